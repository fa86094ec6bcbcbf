"""The servers, clients and loads that the benchmarks use."""
