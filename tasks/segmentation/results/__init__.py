"""The output files of ``segment``: masks, videos, export formats and pages, and the summaries that later runs reuse."""
