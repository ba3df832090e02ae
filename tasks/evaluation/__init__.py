"""Scores models on annotated videos and still images, and writes reports.

Labels are used only for scoring. ``ablation`` plans tables whose rows are trained and scored, such as those of the
papers, and ``comparison`` renders them.
"""
