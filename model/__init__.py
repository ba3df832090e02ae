"""Networks, losses and the video predictor. Runs without Ray, Prefect, MLflow, PyArrow or pydantic."""
