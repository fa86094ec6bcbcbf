"""The replicated log of quorumdns. It knows nothing of DNS or health.

Callers use ``raft.node``. ``driver`` connects the three folders: ``consensus`` has PySyncObj and its
guards, ``storage`` the journal and snapshots, and ``network`` the connections. Only ``storage`` imports
another folder, ``consensus``.

Importing PySyncObj replaces ``socket.inet_ntop`` and ``socket.inet_pton`` for the whole process by versions
that work on Windows only. The originals are restored here.
"""

import _socket
import socket

import pysyncobj as _library

socket.inet_ntop = _socket.inet_ntop
socket.inet_pton = _socket.inet_pton

del _library
