# GWM with its own loss only (no pseudo-labels from the motion network), then self-training on CRF-refined masks.
# Command:  gwm train --experiment gwm_refined --dataset ./dataset
# Hardware: 2 CPU cores
# Time:     50 minutes on slow cores, 8 of them for the refinement
# Expected: label-free J of about 58 on ten sequences of DAVIS2016, trained on them; 56 before the refinement
method:
  base_channels: 16
  objective: blended_then_mixture
  mixture_share: 0.2
  flow_size: [128, 224]
  flow_resize: area
  flow_scaling: residual
optimisation:
  num_steps: 1000
  global_batch_size: 16
  learning_rate: 7.0e-4
  gradient_clip_norm: 5.0
  warmup_steps: 70
  precision: auto
refinement:
  enabled: true
