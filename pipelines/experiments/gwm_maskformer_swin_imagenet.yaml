# GWM with Swin-T pretrained on ImageNet's classes: paper Table 1, row "MaskFormer, Swin-T, CLS".
# The released Swin configuration does not run (K=2, another decoder and learning rate). This preset uses the paper's
# K=4 and section 4.1, with the released head.
# Command:  gwm train --experiment gwm_maskformer_swin_imagenet --dataset URI (ingest with --estimator raft-large first)
# Hardware: one GPU; the paper does not state its own
# Time:     not measured
# Expected: paper: J 78.9 on DAVIS2016, 77.7 on SegTrackv2, 75.5 on FBMS59, checkpoint and foreground chosen with
#           labels, backbone pretrained with labels; not reproduced here yet
method:
  network: maskformer
  maskformer:
    backbone: swin-tiny
    train_backbone: true
    backbone_weights: imagenet-swin-t
optimisation: # 15 000 steps of batch 8, rate 1.5e-4, clip 0.01, warm-up 1500 are the defaults
  decay_horizon_steps: 160000 # released configuration; the rate is still 0.92 of its peak at the end
