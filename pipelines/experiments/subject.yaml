# A head for the main subject: it learns from gwm segment --subject and by GWM's loss, and is judged by that task.
# Command:  gwm train --experiment subject --dataset ./dataset --register subject
# Hardware: 2 CPU cores, or GPUs
# Time:     nearly all of it for the pseudo-labels, once per frame
# Expected: docs/results.md
method:
  name: gwm_cue
  dino: {decoder: linear, blocks: [9, 12], dropout: 0.5}
  num_segments: 3
  objective: blended
  image_size: [208, 224] # whole frames and crops of any shape are batched on 26x28 patches
  flow_size: [104, 112]
  flow_resize: area
  flow_clip_px: 1000 # the camera's motion is large in a crop
  flow_scaling: residual
  loss_weight: 2.0
teacher:
  preset: default-subject
  mask_weight: 1.0
  steps_per_keyframe: 1.5
optimisation:
  num_steps: 100
  learning_rate: 1.0e-3
  weight_decay: 5.0 # without it, long trainings fit the labels' errors
  gradient_clip_norm: 5.0
  warmup_steps: 20
recording:
  checkpoint_every_steps: 200
