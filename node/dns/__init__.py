"""The DNS protocol: finding answers, writing messages, serving them."""
