"""What a training reads: the split into training and held-out clips, sources of frame pairs, sampling and loading."""
