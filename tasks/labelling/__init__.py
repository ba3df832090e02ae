"""Knowledge distillation: runs the teacher over a sample of the datasets, and caches pseudo-labels and keyframes."""
