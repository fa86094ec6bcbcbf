"""The reader for the configuration folder of gdnsd 3. Its manual pages gdnsd.config(5) and gdnsd.zonefile(5) define it."""
