# The motion network: finds what moves by itself in optical flow. It learns from scenes that are rendered while it
# trains, so there is no footage to prepare and no mask that anybody drew. `gwm segment` uses it where no model is given.
# Command:  gwm train --experiment motion                     # renders 3000 scenes
#           The network in the package trained 2200 steps on 1600 simpler scenes, and then on harder ones:
#           gwm train --experiment motion --dataset scenes:600 --initial-model tasks/weights/bundled/motion_model
#           --set optimisation.num_steps=600 --set optimisation.learning_rate=1.0e-3 --set optimisation.warmup_steps=30
#           The same again with 500 scenes, half of them noisy and compressed; the package has the mean of the weights
#           before and after.
# Hardware: 2 CPU cores
# Time:     26 minutes, then 28 and 20 on a slow machine beside other programs
# Expected: label-free J 67.7 on ten sequences of DAVIS2016 at 480p, alone and without CRF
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
