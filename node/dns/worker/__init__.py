"""The UDP workers, their supervision, and the compiled reader that they share with the TCP worker."""
