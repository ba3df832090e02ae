# IMAS / RCF with all three stages, with a linear decoder on cached tokens of a frozen DINOv2 ViT-S/14.
# Command:  gwm train --experiment imas_dinov2 --dataset URI   (ingest with --estimator raft-small first)
# Hardware: 2 CPU cores
# Time:     20 to 60 minutes of one core for the three stages, and then the comparison with the default pipeline
# Expected: docs/results.md
method:
  name: imas_dino
  dino: {decoder: linear, blocks: [9, 12]}
  inference_size: [288, 512] # 36x64 patches; it trains on 22x40
data:
  gaps_from: recipe
  cache_mb: 2560
optimisation:
  num_steps: 400
  learning_rate: 3.0e-3
  gradient_clip_norm: 5.0
  warmup_steps: 50
  precision: auto
refinement: # RCF's stages 2.1 (CRF) and 2.2 (CRF and normalised cut on the DINOv2 tokens)
  enabled: true
  crf_first: true
  constraint: cut
  step_share: 0.15
  rate_share: 0.3
  method_weight: 0.2
  teacher_momentum: 0.98
  certain: 0.7 # as in RCF; with 1 the masks lose thin parts, and with 0.5 they take in spray
