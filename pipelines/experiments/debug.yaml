# Smoke test of training, for integration tests and for trying a new cluster. The resulting model is not usable.
# Command:  gwm train --experiment debug --dataset URI
# Hardware: any; 1 CPU core
# Time:     seconds
# Expected: a model in MLflow; no score
method:
  base_channels: 4
  num_segments: 3
  image_size: [32, 56]
  flow_size: [32, 56]
  flow_resize: area
optimisation:
  num_steps: 6
  global_batch_size: 2
  warmup_steps: 2
  learning_rate: 7.0e-4
  gradient_clip_norm: 5.0
recording:
  checkpoint_every_steps: 2
  log_every_steps: 1
  pictures_every_steps: 3
