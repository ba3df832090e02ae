# The head of the default training: a linear layer adapts to GWM's loss, the default pipeline and change in the footage.
# Command:  gwm train --experiment gwm --dataset ./dataset --register gwm
# Hardware: 2 CPU cores, or GPUs
# Time:     nearly all of it for the pseudo-labels, once per frame
# Expected: docs/results.md
method:
  name: gwm_cue
  learns_from_footage: true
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
  mask_weight: 1.0
  steps_per_keyframe: 1.5
optimisation:
  num_steps: 600
  learning_rate: 1.0e-3
  weight_decay: 5.0 # towards the bundled head; without it, long trainings fit the labels' errors
  gradient_clip_norm: 5.0
  warmup_steps: 20
recording:
  checkpoint_every_steps: 200
