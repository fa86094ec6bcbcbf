"""The comments of an RRset, as clients read and write them.

In PowerDNS, they belong to the whole RRset. But PowerDNS-Admin shows the nth comment beside the nth record, and sends
one for each record. So a list with as many comments as records is paired with them, in both directions.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from node.compat.etcd.keys import plain_comment
from node.compat.powerdns.bodies import Comment
from node.compat.powerdns.contents import list_records
from node.zone.rrset import (
    COMMENT_CHARACTERS_MAX,
    RRset,
    WrittenComment,
    WrittenForm,
    lowercase_names,
    record_comments,
    with_comments,
    with_comments_of,
)

type Comments = tuple[WrittenComment, ...]


def list_comments(rrset: RRset) -> Comments:
    """Return the comments that a client wrote, or one for each record if those have changed since."""
    written = _written(rrset)
    if not rrset.comments and not written:
        return ()
    texts = [plain_comment(rrset.comment_of(record.rdata)) for record in list_records(rrset)]
    if set(texts) == {_join(written)} or texts == [_shorten(comment) for comment in written]:
        return written
    return tuple(WrittenComment(text, "", 0) for text in texts) if any(texts) else ()


def shared_comment(rrset: RRset | None) -> str:
    """Return the comment that a client gave the RRset as a whole. Its new records get it, too."""
    text = _join(_written(rrset))
    return text if rrset and rrset.comments == text else ""


def with_given_comments(
    rrset: RRset, rdatas: Sequence[bytes], given: Sequence[Comment] | None, present: RRset | None
) -> RRset:
    """Return the RRset with the comments of a request; ``rdatas`` has its records in the order of that request."""
    rrset = with_comments_of(rrset, present)
    shared = shared_comment(present)
    if given is None:
        return _with_written(replace(rrset, comments=shared or rrset.comments), _written(present))

    comments = tuple(WrittenComment(comment.content, comment.account, comment.modified_at) for comment in given)
    paired: dict[bytes, WrittenComment] = {}
    if len(comments) == len(rdatas) > 1:
        paired = {
            lowercase_names(rrset.type, rdata): comment for rdata, comment in zip(rdatas, comments, strict=True)
        }
    before = {} if present is None else record_comments(present)
    changed = {
        key: _shorten(comment)
        for key, comment in paired.items()
        if key not in before or _shorten(comment) != plain_comment(before[key])
    }

    # A client that only sends back what it has read moves no comment, even if it has removed or reordered records.
    is_echo = present is not None and not shared and comments == list_comments(present)
    if is_echo and rrset.comments and (not paired or changed.keys() & before.keys()):
        return _with_written(rrset, _written(present))
    if not paired:
        return _with_written(replace(rrset, comments=_join(comments)), comments)

    rrset = _with_written(with_comments(rrset, changed), ())
    comments = tuple(paired[lowercase_names(rrset.type, record.rdata)] for record in list_records(rrset))
    return rrset if comments == list_comments(rrset) else _with_written(rrset, comments)


def _written(rrset: RRset | None) -> Comments:
    return rrset.written.comments if rrset and rrset.written else ()


def _with_written(rrset: RRset, comments: Comments) -> RRset:
    texts = rrset.written.texts if rrset.written else ()
    return replace(rrset, written=WrittenForm(texts, comments) if texts or comments else None)


def _shorten(comment: WrittenComment) -> str:
    return comment.content[:COMMENT_CHARACTERS_MAX]


def _join(comments: Iterable[WrittenComment]) -> str:
    """Join comments into the single comment that other interfaces show. Some programs send empty comments."""
    return "; ".join(comment.content for comment in comments if comment.content)[:COMMENT_CHARACTERS_MAX]
