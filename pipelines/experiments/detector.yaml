# Fine-tunes the bundled detector on the objects that move in your footage. The model then runs alone, with any camera.
# Command:  gwm train --experiment detector --dataset ./dataset --register objects
# Hardware: 2 CPU cores, or GPUs
# Time:     a few minutes, after the pseudo-labels
# Expected: docs/results.md
method:
  name: detector
data:
  gaps: [1] # DIS computes the optical flow of keyframes that the dataset lacks
teacher:
  steps_per_keyframe: 1.5
optimisation:
  optimiser: muon
  num_steps: 1200
  global_batch_size: 12
  learning_rate: 3.0e-3
  gradient_clip_norm: 2.0
  warmup_steps: 20
recording:
  checkpoint_every_steps: 200
  pictures_every_steps: 400
