# GWM with additional pseudo-labels from the bundled motion network.
# Command:  gwm train --experiment gwm_quick --dataset ./dataset
# Hardware: 2 CPU cores
# Time:     10 minutes
# Expected: label-free J of about 65 on ten sequences of DAVIS2016, trained on them; 60 without the pseudo-labels
method:
  base_channels: 16
  image_size: [64, 112]
  flow_size: [64, 112]
  flow_resize: area
  flow_scaling: residual
optimisation:
  num_steps: 700
  learning_rate: 1.5e-3
  gradient_clip_norm: 5.0
  warmup_steps: 100
  precision: auto
  motion_mask_weight: 1.0 # throughout: in only the first half of the steps, J is 7.7 lower
