"""Legacy entry point: ``python -m tasks.review.learn_clicks`` runs ``python -m tasks.recipes.click_network``."""

import runpy

if __name__ == "__main__":
    runpy.run_module("tasks.recipes.click_network", run_name="__main__")
