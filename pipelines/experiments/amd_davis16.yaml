# AMD on DAVIS2016 footage, sized for two CPU cores: a quarter of the network's width, uncropped frames at 64x112.
# Command:  gwm train --experiment amd_davis16 --dataset URI   (needs no optical flow: gwm ingest --estimator none)
# Hardware: 1 CPU core
# Time:     21 minutes
# Expected: not measured on DAVIS with normalise_features; the paper trains for 400 000 steps. Prefer amd_dinov2.
#           --set optimisation.motion_mask_weight=1 adds pseudo-labels from the bundled motion network.
method:
  name: amd
  image_size: [64, 112]
  crop_size: [64, 112]
  flow_size: [64, 128]
  width_divisor: 4
  normalise_features: true
data:
  gaps: [1, 2]
optimisation:
  num_steps: 600
  learning_rate: 3.0e-4
  weight_decay: 1.0e-6
  warmup_steps: 100
  gradient_clip_norm: 1.0
  precision: auto
