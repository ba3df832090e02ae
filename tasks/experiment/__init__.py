"""What a training computes: its typed settings, their presets, and the stored form of earlier releases."""
