# Tables of Guess What Moves (Choudhury et al., BMVC 2022), AMD (Liu et al., NeurIPS 2021), IMAS (Lian et al., 2022) and RCF
# (CVPR 2023). A row's `sets` override the preset, after the `sets` of its table; AblationRow in ablation.py has all fields.
# `paper` is the published J in percent by benchmark; a second number is J under the oracle assignment of segments.

motion-models:
  title: Motion model within a segment, K=4
  source: Table 2
  sets: [method.num_segments=4]
  rows:
    - {name: constant, sets: [method.motion_model=constant], paper: &constant {davis16: [76.8, 77.7]}}
    - {name: affine, sets: [method.motion_model=affine], paper: &affine {davis16: [77.1, 78.8]}}
    - {name: quadratic, sets: [method.motion_model=quadratic], paper: &quadratic {davis16: [79.5, 81.5]}}

segments:
  title: Number of segments K, quadratic motion
  source: Table 2
  sets: [method.motion_model=quadratic]
  rows:
    - {name: k2, sets: [method.num_segments=2], paper: {davis16: [74.5, 74.5]}}
    - {name: k3, sets: [method.num_segments=3], paper: {davis16: [77.8, 79.5]}}
    - {name: k4, sets: [method.num_segments=4], paper: {davis16: [79.5, 81.5]}}
    - {name: k5, sets: [method.num_segments=5], paper: {davis16: [76.0, 79.9]}}

objectives:
  title: Training objective
  note: &objectives mixture is Eq. 3 of the paper, blended what its released code trains, the third is ours
  rows:
    - {name: mixture, sets: [method.objective=mixture]}
    - {name: blended, sets: [method.objective=blended]}
    - {name: blended-then-mixture, sets: [method.objective=blended_then_mixture]}

motion-models-x-objectives:
  title: Motion model and training objective, K=4
  source: Table 2
  note: *objectives
  sets: [method.num_segments=4]
  rows:
    - {name: constant-mixture, sets: [method.motion_model=constant, method.objective=mixture], paper: *constant}
    - {name: constant-blended, sets: [method.motion_model=constant, method.objective=blended], paper: *constant}
    - {name: constant-blended-then-mixture, sets: [method.motion_model=constant, method.objective=blended_then_mixture]}
    - {name: affine-mixture, sets: [method.motion_model=affine, method.objective=mixture], paper: *affine}
    - {name: affine-blended, sets: [method.motion_model=affine, method.objective=blended], paper: *affine}
    - {name: affine-blended-then-mixture, sets: [method.motion_model=affine, method.objective=blended_then_mixture]}
    - {name: quadratic-mixture, sets: [method.motion_model=quadratic, method.objective=mixture], paper: *quadratic}
    - {name: quadratic-blended, sets: [method.motion_model=quadratic, method.objective=blended], paper: *quadratic}
    - {name: quadratic-blended-then-mixture, sets: [method.motion_model=quadratic, method.objective=blended_then_mixture]}

gap-sampling:
  title: How frame gaps are drawn
  note: the paper draws them uniformly, its released code with 50, 33, 17 and 0 %
  rows:
    - {name: uniform, sets: [data.gap_sampling=uniform]}
    - {name: released, sets: [data.gap_sampling=released]}

flow-sources:
  title: Optical flow that is trained on
  source: Tables 7 and 8
  rows:
    - {name: dis, estimator: dis}
    - {name: arflow, estimator: arflow, paper: {davis16: [66.9]}}
    - {name: pwc, estimator: pwc, paper: {davis16: [74.9]}}
    - {name: raft-small, estimator: raft-small}
    - {name: raft-large, estimator: raft-large, paper: {davis16: [79.5]}}
    - {name: raft-large-20, estimator: raft-large-20, paper: {davis16: [79.5]}} # 20 updates, as in GWM's script

generalisation:
  title: Sequences that were not trained on, as they come and after 20 steps of adaptation to each
  source: Table 4, RAFT
  note: &unseen the paper trains on the training split only; here adaptation learns from DIS's optical flow
  rows:
    - {name: zero-shot, unseen: true, paper: {davis16: [66.8], fbms59: [73.2]}}
    - {name: adapted, unseen: true, adapt_steps: 20, paper: {davis16: [76.3], fbms59: [77.1]}}

generalisation-arflow:
  title: The same with optical flow that was learned without labels
  source: Table 4, ARFlow
  note: *unseen
  rows:
    - {name: zero-shot, estimator: arflow, unseen: true, paper: {davis16: [62.5], fbms59: [65.4]}}
    - name: adapted
      estimator: arflow
      unseen: true
      adapt_steps: 20
      paper: {davis16: [65.2], fbms59: [67.6]}

dino-clustering:
  title: DINO keys clustered image by image, without motion and without training
  source: Table 6
  rows:
    - name: spectral-2
      baseline: {algorithm: spectral, num_segments: 2}
      paper: {davis16: [15.79], segtrackv2: [14.89], fbms59: [27.45]}
    - name: k-means-4
      baseline: {algorithm: k-means, num_segments: 4}
      paper: {davis16: [41.79], segtrackv2: [34.84], fbms59: [48.80]}
    - name: k-means-2
      baseline: {algorithm: k-means, num_segments: 2}
      paper: {davis16: [20.24], segtrackv2: [21.14], fbms59: [38.25]}

amd:
  title: AMD as it comes, and after 100 steps of adaptation to each sequence (--base amd or amd_davis16)
  source: Table 1 of GWM, which quotes them
  procedure: >-
    the paper's AMD learned from YouTube-VOS, and the one segment that is its object everywhere was found by looking at
    training frames: AMD (Liu et al., NeurIPS 2021)
  note: trained by AdamW, where the paper has Adam
  sets: [method.name=amd]
  rows:
    - {name: per-image, paper: {davis16: [45.7], segtrackv2: [28.7], fbms59: [42.9]}}
    - name: per-video
      adapt_steps: 100
      adapt_rate: 1.0e-4 # of the released configuration
      paper: {davis16: [57.8], segtrackv2: [57.0], fbms59: [47.5]}

amd-settings:
  title: What AMD's training depends on (--base amd or amd_davis16)
  note: the paper prefers 5 segments to 6 and 8; its text has another loss than its released code
  sets: [method.name=amd]
  rows:
    - {name: released}
    - {name: segments-6, sets: [method.num_segments=6]}
    - {name: segments-8, sets: [method.num_segments=8]}
    - {name: loss-of-the-text, sets: [method.loss=paper]}
    - {name: masks-of-the-own-frame, sets: [method.masks_of=own_frame]}

imas:
  title: What IMAS explains of optical flow, and which features it segments by (--base imas or imas_davis16)
  source: Tables of the ablation study
  procedure: >-
    the paper's ResNet-50 was pretrained by DenseCL and learned from RAFT's optical flow; J is the average over all frames:
    IMAS (Lian et al., arXiv 2212.08816)
  note: >-
    the paper gives no formula for scaling, so that row is ours; what looks alike is told by DINO here, by DenseCL there;
    the paper refines for about 200 steps towards masks that were made once, here refinement takes a tenth of the training
    with the losses of RCF; AdamW stands for Adam
  sets: [method.name=imas, method.entropy_weight=0]
  rows:
    - {name: constant, sets: [method.residual=none, method.merge_features=false], paper: {davis16: [67.6]}}
    - name: robust-loss
      sets: [method.residual=none, method.merge_features=false, method.robust_loss=true]
      paper: {davis16: [69.4]}
    - {name: scaling, sets: [method.residual=scaling, method.merge_features=false], paper: {davis16: [70.4]}}
    - name: affine
      sets: [method.residual=none, method.merge_features=false, method.affine=true]
      paper: {davis16: [68.8]}
    - {name: residual, sets: [method.merge_features=false], paper: {davis16: [73.0]}}
    - {name: merged-features, sets: [method.residual=none], paper: {davis16: [71.0]}}
    - {name: residual-and-merged-features, paper: {davis16: [76.1]}}
    - {name: residual-and-merged-features-crf, crf: rcf, paper: {davis16: [78.4]}}
    - name: low-level-refinement
      sets: &low_level [refinement.enabled=true, refinement.teacher_momentum=1]
      paper: {davis16: [77.3], segtrackv2: [67.9], fbms59: [67.1]}
    - name: low-level-refinement-crf
      sets: *low_level
      crf: rcf
      paper: {davis16: [79.5], segtrackv2: [72.2], fbms59: [68.9]}
    - name: semantic-refinement
      sets: &semantic
        - refinement.enabled=true
        - refinement.teacher_momentum=1
        - refinement.constraint=match
        - refinement.features=dino
        - refinement.feature_weights=dino-vit-s8-timm
      paper: {davis16: [77.7], segtrackv2: [68.6], fbms59: [67.4]}
    - name: semantic-refinement-crf
      sets: *semantic
      crf: rcf
      paper: {davis16: [79.8], segtrackv2: [72.7], fbms59: [69.0]}

rcf:
  title: RCF, stage by stage (--base imas, imas_segtrackv2 or imas_fbms59)
  source: Table 1 of the paper
  procedure: >-
    the paper's ResNet-50 was pretrained by DenseCL and learned from RAFT's optical flow; J is the average over all frames:
    RCF (Lian et al., CVPR 2023)
  note: >-
    the released code weighs the losses of the last stage 2 to 0.1, here they are weighed 10 to 1 as in the one before; AdamW
    stands for Adam
  sets: [method.name=imas]
  rows:
    - {name: stage-1, paper: {davis16: [78.9], segtrackv2: [72.8], fbms59: [66.8]}}
    - {name: stage-1-crf, crf: rcf, paper: {davis16: [81.4], segtrackv2: [77.6], fbms59: [69.1]}}
    - name: all-stages
      sets: &all_stages
        - refinement.enabled=true
        - refinement.constraint=cut
        - refinement.crf_first=true
        - refinement.features=dino
        - refinement.feature_weights=dino-vit-s8-timm
      paper: {davis16: [80.9], segtrackv2: [76.7], fbms59: [69.9]}
    - {name: all-stages-crf, sets: *all_stages, crf: rcf, paper: {davis16: [83.0], segtrackv2: [79.6], fbms59: [72.4]}}
