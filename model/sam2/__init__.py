"""Inference-only SAM 2.1 tiny (Ravi et al. 2024, arXiv 2408.00714): prompted masks and their propagation in video.

SAM 2 was trained on human annotations, so it is used only for interactive corrections and on request, never in the
label-free pipeline. Images may be smaller than the original 1024 pixels, which makes it fast enough on a CPU.

It differs from the authors' video predictor in three ways, whose effect on the masks was not measured:

- The memory attention dates object pointers by their position in the memory bank, not by their distance in frames. The
  pointer of a prompted frame therefore always counts as one step older than the oldest recent one.
- A prompt with several points or a mask always gets the single-mask output. The authors fall back to the best of the
  other three masks if that output is unstable (``dynamic_multimask_via_stability``).
- Small holes in predicted masks are not filled (``fill_hole_area``).
"""
