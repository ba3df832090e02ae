"""Dense CRF: aligns masks with the edges of the image (Krähenbühl and Koltun, NeurIPS 2011)."""
