# What `make demo` trains without DINOv2: a small U-Net on the rendered clips, at half the paper's resolution.
# Command:  GWM_FEATURES=none make demo
# Hardware: 2 CPU cores
# Time:     1.3 minutes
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
