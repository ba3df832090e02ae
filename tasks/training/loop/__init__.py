"""What one worker does: optimiser steps, their metrics and checkpoints, and the choice of foreground segments."""
