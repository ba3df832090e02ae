# A real-time student of the default pipeline, for your own cameras. Start with this preset.
# Command:  gwm train --experiment realtime --dataset ./dataset --register cameras
# Hardware: 2 CPU cores
# Time:     about 20 minutes, half of them for the pseudo-labels of 2400 frames
# Expected: the J of the default pipeline on static cameras, and nearly that on moving ones; docs/results.md
method:
  name: realtime
data:
  gaps: [1] # the student reads no optical flow, so the dataset needs none
  cache_mb: 0 # the pseudo-labelled frames are in memory anyway
optimisation:
  optimiser: muon
  num_steps: 1800
  learning_rate: 1.2e-2
  gradient_clip_norm: 2.0
  warmup_steps: 30
  precision: auto
recording:
  checkpoint_every_steps: 250
  pictures_every_steps: 1800
