# Published results in percent, shown beside ours in reports, each with its source and its evaluation procedure.
# GWM chose foreground and checkpoint with the evaluation labels, so its numbers are not comparable with label-free ones.

.procedures:
  - &frame_by_frame
    foreground: "ground truth, per frame: the better of two merged groups"
    checkpoint: best J on the labelled validation set (released code)
    label_free: false
  - &by_agreement
    foreground: "label-free: one channel per model, by agreement of motion and appearance"
    checkpoint: last step
    label_free: true
  - &by_inspection
    foreground: one channel per model, by inspection of training frames
    checkpoint: last step
    label_free: false
  - &by_border
    foreground: "label-free: of two merged groups the one that touches the border less"
    checkpoint: best J on the labelled frames of DAVIS2016 (released code)
    label_free: false
  - &quoted
    source: GWM (Choudhury et al., BMVC 2022), Table 1, which quotes it
    foreground: see its paper
    checkpoint: see its paper
    label_free: null
  - &mg
    model: MG
    source: MG (Yang et al., ICCV 2021), as GWM's Table 1 quotes it
    foreground: "ground truth, per frame and optical flow: the better of two segments"
    checkpoint: best J on the labelled validation set (released code)
    label_free: false
  - &tokencut
    model: TokenCut
    source: TokenCut (Wang et al., CVPR 2022), README of the released code
    foreground: "label-free: of two groups the one with the largest value of the eigenvector"
    checkpoint: none, since DINO ViT-S/16 is not trained further
    label_free: true
    note: Without bilateral solver; its foreground is one connected part.
  - &tokencut_refined
    model: TokenCut, bilateral solver
    source: TokenCut (Wang et al., CVPR 2022), README of the released code
    foreground: "label-free: of two groups the one with the largest value of the eigenvector"
    checkpoint: none, since DINO ViT-S/16 is not trained further
    label_free: true

davis16:
  - <<: *frame_by_frame
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), Tables 1 and 10
    protocol: mean of sequence means, without the first two frames and the last
    scores: {J: 79.5}
    note: Pretrained on ImageNet without labels (DINO); no CRF.
    sequences:
      {blackswan: 67.0, bmx-trees: 58.2, breakdance: 86.2, camel: 89.4, car-roundabout: 81.4, car-shadow: 84.3,
       cows: 90.4, dance-twirl: 87.4, dog: 92.9, drift-chicane: 78.6, drift-straight: 80.6, goat: 78.6,
       horsejump-high: 84.9, kite-surf: 64.4, libby: 82.9, motocross-jump: 74.1, paragliding-launch: 62.2,
       parkour: 86.1, scooter-black: 82.1, soapbox: 79.2}
  - <<: *frame_by_frame
    model: GWM, MaskFormer + DINO, CRF
    source: GWM (Choudhury et al., BMVC 2022), Tables 1 and 10
    protocol: mean of sequence means, without the first two frames and the last
    scores: {J: 80.7}
    note: Dense CRF after the network, its parameters unpublished.
    sequences:
      {blackswan: 67.4, bmx-trees: 59.8, breakdance: 87.4, camel: 90.6, car-roundabout: 81.2, car-shadow: 83.9,
       cows: 91.3, dance-twirl: 88.8, dog: 93.9, drift-chicane: 82.0, drift-straight: 82.1, goat: 75.8,
       horsejump-high: 88.0, kite-surf: 67.5, libby: 84.5, motocross-jump: 75.1, paragliding-launch: 64.1,
       parkour: 88.1, scooter-black: 82.1, soapbox: 81.0}
  - <<: *frame_by_frame
    model: GWM, U-Net
    source: GWM (Choudhury et al., BMVC 2022), Table 1
    protocol: mean of sequence means, without the first two frames and the last
    scores: {J: 78.3}
    note: Segments merged on DINO features, flow by RAFT; no numbers per sequence are published.
  - <<: *by_agreement
    model: IMAS + CRF
    source: IMAS (arXiv 2212.08816), per-sequence table
    protocol: mean over all frames
    scores: {J: 79.8}
    note: Dense CRF after the network; ResNet-50 pretrained on ImageNet without labels.
    sequences:
      {blackswan: 66.1, bmx-trees: 60.2, breakdance: 81.0, camel: 83.9, car-roundabout: 87.6, car-shadow: 85.3,
       cows: 87.0, dance-twirl: 85.7, dog: 82.8, drift-chicane: 78.8, drift-straight: 78.8, goat: 80.1,
       horsejump-high: 87.4, kite-surf: 64.2, libby: 82.8, motocross-jump: 72.0, paragliding-launch: 63.0,
       parkour: 86.2, scooter-black: 82.1, soapbox: 87.2}
  - <<: *by_agreement
    model: RCF
    source: RCF (Lian et al., CVPR 2023), all stages, no post-processing
    protocol: mean over all frames
    scores: {J: 80.9}
    note: 83.0 with a dense CRF.
  - <<: *by_inspection
    model: AMD, adapted per video
    source: AMD (Liu et al., NeurIPS 2021)
    protocol: mean over all frames; not said how they are weighted
    scores: {J: 57.8}
    note: 45.7 without adaptation to each video; nothing is pretrained.
  - {<<: *mg, scores: {J: 68.3}}
  - {<<: *quoted, model: EM, scores: {J: 69.3}}
  - {<<: *quoted, model: OCLR, scores: {J: 78.9}}
  - {<<: *quoted, model: DS, scores: {J: 79.1}}
  - {<<: *quoted, model: CIS, scores: {J: 59.2}}
  - {<<: *quoted, model: "CIS, post-processed", scores: {J: 71.5}}
  - {<<: *quoted, model: "DyStaB, CRF", scores: {J: 80.0}}

segtrackv2:
  - <<: *frame_by_frame
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), Tables 1 and 11
    protocol: mean over all frames but the last of each sequence, copy of 1066 frames
    scores: {J: 78.3}
    note: Pretrained on ImageNet without labels (DINO); no CRF, 78.9 with one.
    sequences:
      {drift: 86.1, birdfall: 67.8, girl: 84.5, cheetah: 57.0, worm: 83.7, parachute: 90.6, monkeydog: 22.9,
       hummingbird: 57.3, soldier: 77.4, bmx: 76.4, frog: 84.1, penguin: 77.7, monkey: 75.0, bird_of_paradise: 92.3}
  - <<: *frame_by_frame
    model: GWM, U-Net
    source: GWM (Choudhury et al., BMVC 2022), Table 1
    protocol: mean over all frames but the last of each sequence, copy of 1066 frames
    scores: {J: 76.8}
    note: No numbers per sequence are published.
  - <<: *by_agreement
    model: IMAS + CRF
    source: IMAS (arXiv 2212.08816), per-sequence table
    protocol: mean over all frames, copy of 976 frames
    scores: {J: 72.7}
    note: Dense CRF after the network; 68.6 without.
    sequences:
      {drift: 87.1, birdfall: 1.9, girl: 83.2, cheetah: 50.6, worm: 85.6, parachute: 93.8, monkeydog: 15.4,
       hummingbird: 54.6, soldier: 82.0, bmx: 75.1, frog: 77.1, penguin: 64.5, monkey: 86.4, bird_of_paradise: 86.7}
  - <<: *by_agreement
    model: RCF
    source: RCF (Lian et al., CVPR 2023), all stages, no post-processing
    protocol: mean over all frames, copy of 976 frames
    scores: {J: 76.7}
    note: 79.6 with a dense CRF.
  - <<: *by_inspection
    model: AMD, adapted per video
    source: AMD (Liu et al., NeurIPS 2021)
    protocol: mean over all frames; not said how they are weighted
    scores: {J: 57.0}
    note: 28.7 without adaptation to each video; nothing is pretrained.
  - {<<: *mg, scores: {J: 58.6}}
  - {<<: *quoted, model: EM, scores: {J: 55.5}}
  - {<<: *quoted, model: OCLR, scores: {J: 71.6}}
  - {<<: *quoted, model: DS, scores: {J: 72.1}}
  - {<<: *quoted, model: CIS, scores: {J: 45.6}}
  - {<<: *quoted, model: "CIS, post-processed", scores: {J: 62.0}}
  - {<<: *quoted, model: "DyStaB, CRF", scores: {J: 74.2}}

fbms59:
  - <<: *frame_by_frame
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), Tables 1 and 12
    protocol: "mean over all annotated frames but the last of each video: 338"
    scores: {J: 77.4}
    note: Pretrained on ImageNet without labels (DINO); no CRF.
    sequences:
      {camel01: 86.8, cars1: 86.9, cars10: 64.6, cars4: 81.5, cars5: 81.6, cats01: 87.7, cats03: 69.4, cats06: 66.5,
       dogs01: 76.3, dogs02: 85.3, farm01: 90.8, giraffes01: 82.1, goats01: 79.9, horses02: 80.4, horses04: 59.8,
       horses05: 72.8, lion01: 75.1, marple12: 81.9, marple2: 84.4, marple4: 81.1, marple6: 95.1, marple7: 76.6,
       marple9: 95.4, people03: 90.1, people1: 85.3, people2: 88.1, rabbits02: 91.2, rabbits03: 81.5, rabbits04: 43.8,
       tennis: 73.3}
  - <<: *frame_by_frame
    model: GWM, MaskFormer + DINO, CRF
    source: GWM (Choudhury et al., BMVC 2022), Tables 1 and 12
    protocol: "mean over all annotated frames but the last of each video: 338"
    scores: {J: 78.4}
    note: Dense CRF after the network, its parameters unpublished.
    sequences:
      {camel01: 91.0, cars1: 86.8, cars10: 64.8, cars4: 82.4, cars5: 82.1, cats01: 89.5, cats03: 63.2, cats06: 67.4,
       dogs01: 75.6, dogs02: 86.4, farm01: 90.5, giraffes01: 83.9, goats01: 83.7, horses02: 83.6, horses04: 60.5,
       horses05: 74.5, lion01: 75.0, marple12: 81.6, marple2: 85.9, marple4: 82.4, marple6: 95.1, marple7: 77.6,
       marple9: 96.3, people03: 91.0, people1: 87.2, people2: 89.7, rabbits02: 91.2, rabbits03: 84.4, rabbits04: 44.1,
       tennis: 74.2}
  - <<: *frame_by_frame
    model: GWM, U-Net
    source: GWM (Choudhury et al., BMVC 2022), Table 1
    protocol: "mean over all annotated frames but the last of each video: 338"
    scores: {J: 72.0}
    note: No numbers per sequence are published.
  - <<: *by_agreement
    model: IMAS + CRF
    source: IMAS (arXiv 2212.08816), per-sequence table
    protocol: mean over all 367 annotated frames
    scores: {J: 69.0}
    note: Dense CRF after the network; 67.4 without.
    sequences:
      {camel01: 89.8, cars1: 85.4, cars10: 32.4, cars4: 83.9, cars5: 80.0, cats01: 90.4, cats03: 69.8, cats06: 56.9,
       dogs01: 61.7, dogs02: 84.4, farm01: 80.5, giraffes01: 58.5, goats01: 78.1, horses02: 82.4, horses04: 77.3,
       horses05: 53.5, lion01: 78.1, marple12: 76.3, marple2: 85.4, marple4: 87.2, marple6: 54.4, marple7: 78.6,
       marple9: 49.6, people03: 81.2, people1: 79.8, people2: 83.6, rabbits02: 74.0, rabbits03: 55.8, rabbits04: 0.5,
       tennis: 78.5}
  - <<: *by_agreement
    model: RCF
    source: RCF (Lian et al., CVPR 2023), all stages, no post-processing
    protocol: mean over all 367 annotated frames
    scores: {J: 69.9}
    note: 72.4 with a dense CRF.
  - <<: *by_inspection
    model: AMD, adapted per video
    source: AMD (Liu et al., NeurIPS 2021)
    protocol: mean over annotated frames; neither which nor how they are weighted is said
    scores: {J: 47.5}
    note: 42.9 without adaptation to each video; nothing is pretrained.
  - {<<: *mg, scores: {J: 53.1}}
  - {<<: *quoted, model: EM, scores: {J: 57.8}}
  - {<<: *quoted, model: OCLR, scores: {J: 68.7}}
  - {<<: *quoted, model: DS, scores: {J: 71.8}}
  - {<<: *quoted, model: CIS, scores: {J: 36.8}}
  - {<<: *quoted, model: "CIS, post-processed", scores: {J: 63.5}}
  - {<<: *quoted, model: "DyStaB, CRF", scores: {J: 73.2}}

cub:
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), image segmentation tables
    scores: {accuracy: 93.5, J: 64.6, max_F_beta: 80.9}
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), released notebook
    scores: {accuracy: 93.58, J: 65.34, F_beta: 81.06, max_F_beta: 81.07}

duts:
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), image segmentation tables
    scores: {accuracy: 91.5, J: 49.2, F_beta: 65.6}
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), released notebook
    scores: {accuracy: 91.54, J: 49.1, F_beta: 65.58, max_F_beta: 65.59}
  - <<: *by_inspection
    model: AMD
    source: AMD (Liu et al., NeurIPS 2021)
    scores: {F_beta: 60.2, MAE: 13.0}
    note: The threshold of F is not said.
  - {<<: *tokencut, scores: {accuracy: 90.3, J: 57.6, max_F_beta: 67.2}}
  - {<<: *tokencut_refined, scores: {accuracy: 91.4, J: 62.4, max_F_beta: 75.5}}

ecssd:
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), image segmentation tables
    scores: {accuracy: 88.5, J: 56.1, F_beta: 74.3}
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), released notebook
    scores: {accuracy: 88.43, J: 55.96, F_beta: 74.2, max_F_beta: 74.88}
  - {<<: *tokencut, scores: {accuracy: 91.8, J: 71.2, max_F_beta: 80.3}}
  - {<<: *tokencut_refined, scores: {accuracy: 93.4, J: 77.2, max_F_beta: 87.4}}

dut-omron:
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), image segmentation tables
    scores: {accuracy: 89.3, J: 41.31, F_beta: 56.3}
  - <<: *by_border
    model: GWM, MaskFormer + DINO
    source: GWM (Choudhury et al., BMVC 2022), released notebook
    scores: {accuracy: 89.38, J: 41.25, F_beta: 56.33, max_F_beta: 56.56}
  - {<<: *tokencut, scores: {accuracy: 88.0, J: 53.3, max_F_beta: 60.0}}
  - {<<: *tokencut_refined, scores: {accuracy: 89.7, J: 61.8, max_F_beta: 69.7}}
