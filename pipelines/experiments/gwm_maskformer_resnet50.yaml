# GWM with ResNet-50 pretrained on ImageNet's classes: paper Table 1, row "MaskFormer, ResNet-50, CLS".
# The released ResNet-50 configuration does not run (K=2, another decoder and learning rate). This preset uses the
# paper's K=4 and section 4.1, with the released head and the released learning rate factor of the backbone.
# Command:  gwm train --experiment gwm_maskformer_resnet50 --dataset URI   (ingest with --estimator raft-large first)
# Hardware: one GPU; the paper does not state its own
# Time:     not measured
# Expected: paper: J 77.5 on DAVIS2016, 75.8 on SegTrackv2, 72.9 on FBMS59, checkpoint and foreground chosen with
#           labels, backbone pretrained with labels; not reproduced here yet
method:
  network: maskformer
  maskformer:
    backbone: resnet50
    train_backbone: true
    backbone_weights: imagenet-resnet50
optimisation: # 15 000 steps of batch 8, rate 1.5e-4, clip 0.01, warm-up 1500 are the defaults
  backbone_rate_factor: 0.1 # released configuration
  decay_horizon_steps: 160000 # released configuration; the rate is still 0.92 of its peak at the end
