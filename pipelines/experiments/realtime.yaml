# A detector for gwm watch and streams: the preset detector on a smaller sample, judged against the bundled real-time model.
# Command:  gwm train --experiment realtime --dataset ./dataset --register cameras
# Hardware: 2 CPU cores, or GPUs
# Time:     a few minutes, after the pseudo-labels of 2400 frames
# Expected: docs/results.md
method:
  name: detector
  for_streams: true
data:
  gaps: [1] # DIS computes the optical flow of keyframes that the dataset lacks
teacher:
  max_frames: 2400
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
