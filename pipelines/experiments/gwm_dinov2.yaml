# GWM's loss alone, with a linear decoder on cached tokens of a frozen DINOv2 ViT-S/14, over the dataset's own frame gaps.
# Command:  gwm train --experiment gwm_dinov2 --dataset URI   (ingest with --estimator raft-small first)
# Hardware: 2 CPU cores
# Time:     6 minutes of one core, 5 of them for DINOv2
# Expected: docs/results.md
# With the convolutional decoder, or with batches of 8 at three times the rate, some seeds lose 10 J: the object's
# segment then also takes the ground or the spray around it. With four segments, objects lose their limbs.
method:
  network: dino
  dino: {decoder: linear, blocks: [9, 12], dropout: 0.4}
  num_segments: 3
  objective: blended
  image_size: [176, 320] # 22x40 patches
  flow_size: [88, 160]
  flow_resize: area
  flow_scaling: residual
data:
  gaps_from: recipe
  cache_mb: 2560
optimisation:
  num_steps: 200
  global_batch_size: 24
  learning_rate: 1.0e-3
  gradient_clip_norm: 5.0
  warmup_steps: 50
  precision: auto
