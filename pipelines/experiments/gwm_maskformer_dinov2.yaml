# GWM's main model with the attention keys of a frozen DINOv2 ViT-S/14 instead of DINO's. It is not in the paper.
# ViT-B/14: --set method.maskformer.backbone=dinov2-vit-b14 --set method.maskformer.backbone_weights=dinov2-vit-b14
# Command:  gwm train --experiment gwm_maskformer_dinov2 --dataset URI   (ingest with --estimator raft-large first)
# Hardware: one GPU
# Time:     not measured
# Expected: not measured
method:
  network: maskformer
  maskformer:
    backbone: dinov2-vit-s14
    backbone_weights: dinov2-vit-s14
optimisation: # 15 000 steps of batch 8, rate 1.5e-4, clip 0.01, warm-up 1500 are the defaults
  decay_horizon_steps: 160000 # released configuration of gwm_maskformer_dino
