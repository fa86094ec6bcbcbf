"""Notifications by webhook, chat, program or mail.

``notifier`` sends the events of the log, in the order that ``schedule`` decides. ``incident_reporter`` adds the events
of incidents to it. ``problems`` and ``alarms`` send the problems of the status, which must also work without a quorum.
"""
