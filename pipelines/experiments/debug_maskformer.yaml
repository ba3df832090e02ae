# Smoke test of the MaskFormer, with a trainable 64-channel ViT from random weights. The resulting model is not usable.
# Command:  gwm train --experiment debug_maskformer --dataset URI
# Hardware: any; 1 CPU core
# Time:     seconds
# Expected: a model in MLflow; no score
method:
  network: maskformer
  num_segments: 3
  maskformer:
    backbone: dino-vit-s8
    train_backbone: true
    width_divisor: 6
    channels: 32
    num_heads: 4
    feedforward_channels: 64
    num_decoder_layers: 2
  image_size: [32, 56]
  flow_size: [32, 56]
  flow_resize: area
optimisation:
  num_steps: 6
  global_batch_size: 2
  warmup_steps: 2
recording:
  checkpoint_every_steps: 2
  log_every_steps: 1
  pictures_every_steps: 3
