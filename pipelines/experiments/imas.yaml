# IMAS / RCF, first stage, on DAVIS2016: RCF's released configuration.
# Command:  gwm train --experiment imas --dataset URI   (ingest with --estimator raft-large --gaps 1,-1 first)
# Weights:  DenseCL, downloaded from MMSelfSup. To start from the authors' file instead, see docs/models.md
# Hardware: two GPUs in the released code
# Time:     not measured
# Expected: papers: J 76.1 (IMAS) and 78.9 (RCF) on DAVIS2016, average over all frames; not reproduced here yet
method:
  name: imas
  backbone_weights: densecl-resnet50
data:
  gaps: [1]
  horizontal_flip: true
optimisation:
  num_steps: 43200 # 200 epochs of 3455 frames
  global_batch_size: 16
  learning_rate: 1.0e-4
  weight_decay: 1.0e-4
  warmup_steps: 0
  gradient_clip_norm: 1.0e+6 # none
refinement: # stage 2.1 of RCF, which follows with --set refinement.enabled=true
  certain: 0.7
