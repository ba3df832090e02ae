# Fine-tunes the bundled real-time model on your own static cameras.
# Command:  gwm train --experiment realtime --dataset ./dataset --register cameras
# Hardware: 2 CPU cores
# Time:     about 10 minutes, after the pseudo-labels of 2400 frames
# Expected: closer to the default pipeline than the bundled model, on these cameras
method:
  name: realtime
  network: causal
  crowds: 10
  bundled_fraction: 0.3
  episode_frames: 2
data:
  gaps: [1] # the student reads no optical flow, so the dataset needs none
optimisation:
  optimiser: muon
  num_steps: 400
  learning_rate: 5.0e-4
  gradient_clip_norm: 2.0
  warmup_steps: 20
recording:
  checkpoint_every_steps: 50
  pictures_every_steps: 200
