# IMAS / RCF, first stage, on FBMS59: RCF's released configuration.
# Command:  gwm train --experiment imas_fbms59 --dataset URI   (weights and optical flow as in imas.yaml)
# Hardware: two GPUs in the released code
# Time:     not measured
# Expected: paper: J 66.8 (RCF) on FBMS59, average over the annotated frames; not reproduced here yet
method:
  name: imas
  num_segments: 3
  backbone_weights: densecl-resnet50
  affine: true
data:
  gaps: [1]
  horizontal_flip: true
optimisation:
  num_steps: 3468 # 4 epochs of 13 860 frames
  decay_horizon_steps: 17340 # 20 epochs
  global_batch_size: 16
  learning_rate: 1.0e-4
  weight_decay: 1.0e-6
  warmup_steps: 0
  gradient_clip_norm: 1.0e+6 # none
refinement: # stage 2.1 of RCF, which follows with --set refinement.enabled=true
  certain: 0.7
  dilation: 7 # IMAS, with refinement.constraint=match
  step_share: 1.0
