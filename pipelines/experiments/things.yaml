# Knows what could move, in single images: a head on DINOv2, from the masks of what moves in your own footage.
# Command:  gwm train --experiment things --dataset ./dataset    (88 MB are downloaded once; gwm weights)
# Hardware: 2 CPU cores
# Time:     2 minutes of one core: 0.46 s for each of 240 frames, and 0.06 s a step
# Expected: label-free J 78.3 on ten sequences of DAVIS2016, learned on these; 81.4 of the model in the package, which this
#           command made of the 101 clips in tasks/weights/bundled/things_model/CREDITS.csv
method:
  name: things
data:
  gaps: [1] # each frame has one mask to learn, and is looked at once
optimisation:
  num_steps: 250
  global_batch_size: 12
  learning_rate: 3.0e-3
  weight_decay: 0.1
  gradient_clip_norm: 5.0
  warmup_steps: 0
  motion_mask_weight: 1.0 # the only thing it learns
recording:
  checkpoint_every_steps: 125
  pictures_every_steps: 250
