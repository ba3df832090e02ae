# The preset of `make demo`: trains on the rendered clips on a laptop, at half the paper's resolution.
# Command:  make demo
# Hardware: 2 CPU cores
# Time:     1.3 minutes, of 2.8 for the whole demo
# Expected: label-free J 86 on the six rendered clips
method:
  base_channels: 16
  image_size: [64, 112]
  flow_size: [64, 112]
  flow_resize: area
  flow_scaling: residual
optimisation:
  num_steps: 250
  learning_rate: 1.5e-3
  gradient_clip_norm: 5.0
  warmup_steps: 100
  precision: auto
  motion_mask_weight: 1.0
data:
  gaps: [1] # one pseudo-label per frame
recording:
  checkpoint_every_steps: 125
  pictures_every_steps: 125
