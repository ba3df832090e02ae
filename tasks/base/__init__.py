"""What every other package needs: errors, settings and limits, secrets, the release, and reading documents."""
