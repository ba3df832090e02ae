# IMAS on DAVIS2016 footage, sized for two CPU cores: a quarter of the network's width, uncropped frames at 64x112,
# trained from random weights.
# Command:  gwm train --experiment imas_davis16 --dataset URI
# Hardware: 1 CPU core
# Time:     15 minutes
# Expected: label-free J 48.4 on ten sequences of DAVIS2016, trained on them
method:
  name: imas
  image_size: [64, 112]
  crop_size: [64, 112]
  width_divisor: 4
data:
  gaps: [1, 2]
optimisation:
  num_steps: 600
  learning_rate: 1.0e-3
  weight_decay: 1.0e-4
  warmup_steps: 100
  gradient_clip_norm: 1.0
  precision: auto
