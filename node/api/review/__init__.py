"""The review of a write: one list of rules for writes, dry runs, plans, undo, imports and the dashboard's previews.

1. A rule reads the States before and after a write (``outcome``), and yields texts. ``rules`` lists all of them.
2. A finding is a *harm* if its rule has a gate, and the gate is open. All other findings are advice.
3. A gate reads only the commands, and the objects that they name. If all gates are shut, the write is proposed at once.
4. Otherwise the dispatcher tries the write on a copy of the State, and refuses a harm without ``accept_loss``.
5. No gate opens for an override, a maintenance or a heartbeat: nobody is asked during an emergency.
6. A risk that is already there is not asked about again.
7. It makes no difference whether the write is a single command, a pattern, a file, an import, an undo or a restore.

The review is not part of the log. If another write comes between the trial and the commit, a harm is only a warning.
What must hold even then belongs into ``node.state.apply``.
"""
