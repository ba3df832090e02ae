# The motion network, which segments independently moving objects in optical flow. It trains on synthetic scenes that
# are rendered on the fly, so it needs no footage and no human labels. The default pipeline uses the bundled one.
# Command:  gwm train --experiment motion   (one stage on 3000 scenes)
#           python -m recipes motion_model --out DIR   (the three stages of the bundled network)
# Hardware: 2 CPU cores
# Time:     26, 28 and 20 minutes for the three stages, the last two on a slow, busy machine
# Expected: the bundled network: label-free J 67.7 on ten sequences of DAVIS2016 at 480p, alone and without CRF
method:
  name: motion_network
data:
  horizontal_flip: true
  cache_mb: 0 # rendered scenes stay in memory anyway
optimisation:
  num_steps: 3000
  global_batch_size: 16
  learning_rate: 2.0e-3
  gradient_clip_norm: 5.0
  warmup_steps: 100
  precision: auto
recording:
  checkpoint_every_steps: 250
