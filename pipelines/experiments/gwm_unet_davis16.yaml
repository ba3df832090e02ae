# GWM with a small U-Net on DAVIS2016 footage, sized for an hour on two CPU cores: a quarter of the paper's width
# (base_channels 64), optical flow compared at the network's resolution instead of 480x854, every clip weighted equally,
# and the mixture objective for the last fifth of the steps only.
# Command:  gwm train --experiment gwm_unet_davis16 --dataset URI
# Hardware: 2 CPU cores
# Time:     43 minutes of two cores (86.5 core-minutes, measured)
# Expected: label-free J 63.7 on ten sequences of DAVIS2016 at 480p, GWM's averaging
method:
  base_channels: 16
  objective: blended_then_mixture
  mixture_share: 0.2
  flow_size: [128, 224]
  flow_resize: area
  flow_scaling: residual
optimisation:
  num_steps: 4400
  global_batch_size: 16 # paper, section 4.1: the U-Net's batch, rate and clip
  learning_rate: 7.0e-4
  gradient_clip_norm: 5.0
  warmup_steps: 300
  precision: auto
recording:
  checkpoint_every_steps: 250
