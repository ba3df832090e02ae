# Add this to compose.yaml on a machine with NVIDIA GPUs and the NVIDIA Container Toolkit. A container sees only the GPUs
# reserved for it, and this is a separate file because Docker rejects a reservation on a machine without GPUs.
#   docker compose -f infra/compose.yaml -f infra/compose.gpu.yaml up --build
x-gpus: &gpus
  resources: {reservations: {devices: [{driver: nvidia, count: all, capabilities: [gpu]}]}}

services:
  ray-worker: # do not scale this service: each replica would claim all GPUs
    deploy: *gpus
    environment: &device
      GWM_DEVICE: ${GWM_DEVICE:-auto}

  worker:
    deploy: *gpus
    environment: *device

  ray-head: # for Ray jobs, which start there
    environment: *device
