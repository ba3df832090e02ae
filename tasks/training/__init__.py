"""Train a model on a dataset. Each part may import those above it::

data/           the split of the clips, sources of frame pairs, sampling and loading
detector/       the labels, samples and rounds of a detector
plans.py        what each kind of training needs around the loop
state/          the run and its job, their folder, checkpoints, stop requests and the MLflow run
loop/           the training loop of one worker
driver/         starts or resumes a training, locally or on Ray Train, and publishes the model
adaptation.py   fine-tunes a trained model on a single clip at test time
"""
