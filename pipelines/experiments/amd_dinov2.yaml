# AMD's photometric loss, with a linear decoder on cached tokens of a frozen DINOv2 ViT-S/14. It needs no optical flow.
# Command:  gwm train --experiment amd_dinov2 --dataset URI   (gwm ingest --estimator none is enough)
# Hardware: 2 CPU cores
# Time:     5 minutes of one core, nearly all of them for DINOv2
# Expected: docs/results.md
# Training twice as long lowered J by 2; a Potts term, a sparsity prior on the flow and guided upsampling did not help.
method:
  name: amd_dino
  dino: {decoder: linear, blocks: [9, 12], dropout: 0.4}
  outlier_weight: 0.1
data:
  cache_mb: 2560
optimisation:
  num_steps: 200
  learning_rate: 3.0e-3
  gradient_clip_norm: 5.0
  warmup_steps: 30
