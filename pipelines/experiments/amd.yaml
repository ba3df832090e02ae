# AMD as published (section 4 of the paper and the released configuration). It trains on pairs of neighbouring frames
# and does not read the dataset's optical flow.
# Command:  gwm train --experiment amd --dataset URI   (the paper trains on YouTube-VOS 2019)
# Hardware: eight GPUs in the paper
# Time:     not measured
# Expected: paper: J 57.8 on DAVIS2016, 57.0 on SegTrackv2, 47.5 on FBMS59 with test-time adaptation (gwm evaluate
#           --adapt-steps 100); 45.7, 28.7 and 42.9 without; number of segments chosen with labels; not reproduced here yet
method:
  name: amd
data:
  gaps: [1]
  horizontal_flip: true # paper; the released code does not mirror
optimisation:
  num_steps: 400000
  global_batch_size: 16
  learning_rate: 1.0e-4
  weight_decay: 1.0e-6
  warmup_steps: 0
  gradient_clip_norm: 1.0e+6 # none
