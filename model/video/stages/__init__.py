"""The stages of the video predictor, one per file. ``model/video/presets.py`` shows their order."""
