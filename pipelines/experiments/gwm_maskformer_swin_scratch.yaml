# GWM with Swin-T from random weights: paper Table 1, row "MaskFormer, Swin-T, scratch".
# The released Swin configuration does not run (K=2, another decoder and learning rate). This preset uses the paper's
# K=4 and section 4.1, with the released head.
# Command:  gwm train --experiment gwm_maskformer_swin_scratch --dataset URI (ingest with --estimator raft-large first)
# Hardware: one GPU; the paper does not state its own
# Time:     not measured
# Expected: paper: J 78.3 on DAVIS2016, 75.2 on SegTrackv2, 68.8 on FBMS59, checkpoint and foreground chosen with
#           labels; not reproduced here yet
method:
  network: maskformer
  maskformer:
    backbone: swin-tiny
    train_backbone: true
optimisation: # batch 8, rate 1.5e-4, clip 0.01, warm-up 1500 are the defaults
  num_steps: 20000 # from scratch (paper, section 4.1)
  decay_horizon_steps: 160000 # released configuration; the rate is still 0.89 of its peak at the end
