"""Scores models on annotated videos and still images, and writes reports.

Labels are used only for scoring. ``ablation`` plans tables whose rows are trained and scored, such as those of the
papers, and ``comparison`` renders them.
"""

from tasks.evaluation._evaluate import Evaluation, describe_model, evaluate, log_evaluation
from tasks.evaluation._files import require_writable, work_folder, write_scores
from tasks.evaluation._job import ClusteringBaseline, EvaluationJob
from tasks.evaluation._report import EvaluationReport, with_nulls
from tasks.evaluation._scores import LABEL_FREE
from tasks.evaluation._stored import score_rendered_results

__all__ = [
    "LABEL_FREE",
    "ClusteringBaseline",
    "Evaluation",
    "EvaluationJob",
    "EvaluationReport",
    "describe_model",
    "evaluate",
    "log_evaluation",
    "require_writable",
    "score_rendered_results",
    "with_nulls",
    "work_folder",
    "write_scores",
]
