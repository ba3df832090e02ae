# GWM's loss alone, with a light decoder on cached tokens of a frozen DINOv2 ViT-S/14, over the dataset's own frame gaps.
# Command:  gwm train --experiment gwm_dinov2 --dataset URI   (ingest with --estimator raft-small first)
# Hardware: 2 CPU cores
# Time:     9 minutes of one core, 6 of them for DINOv2
# Expected: label-free J 76.6 with --crf gwm on the 20 DAVIS2016 sequences; docs/results.md
# Training twice as long lowered J by 2, and stronger dropout with more weight decay by 3.
method:
  network: dino
  objective: blended
  image_size: [176, 320] # 22x40 patches
  flow_size: [88, 160]
  flow_resize: area
  flow_scaling: residual
data:
  gaps_from: recipe
  cache_mb: 2560
optimisation:
  num_steps: 400
  learning_rate: 3.0e-3
  gradient_clip_norm: 5.0
  warmup_steps: 50
  precision: auto
