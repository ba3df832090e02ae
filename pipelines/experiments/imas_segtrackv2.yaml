# IMAS / RCF, first stage, on SegTrackv2: RCF's released configuration.
# Command:  gwm train --experiment imas_segtrackv2 --dataset URI   (weights and optical flow as in imas.yaml)
# Hardware: two GPUs in the released code
# Time:     not measured
# Expected: paper: J 72.8 (RCF) on SegTrackv2, average over all frames; not reproduced here yet
method:
  name: imas
  backbone_weights: densecl-resnet50
  merge_features: false
  affine: true
  compactness_weight: 1.0
data:
  gaps: [1]
  horizontal_flip: true
optimisation:
  num_steps: 1220 # 20 epochs of 976 frames
  global_batch_size: 16
  learning_rate: 1.0e-4
  weight_decay: 1.0e-6
  warmup_steps: 0
  gradient_clip_norm: 1.0e+6 # none
refinement: # stage 2.1 of RCF, which follows with --set refinement.enabled=true
  certain: 0.7
  dilation: 7 # IMAS, with refinement.constraint=match
  step_share: 1.0
