"""Knowledge distillation: pseudo-labels for a student, and its comparison with the teacher."""
