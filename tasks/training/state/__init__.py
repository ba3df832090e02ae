"""What a training stores and needs to resume: its folder, checkpoints, stop requests and MLflow run."""
