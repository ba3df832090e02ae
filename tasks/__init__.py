"""Ray tasks and the plain functions behind them: footage, datasets, training, evaluation, segmentation."""
