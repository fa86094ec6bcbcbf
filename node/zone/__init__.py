"""DNS data without I/O: names, RRsets, serials, zones, zone files and signatures."""
