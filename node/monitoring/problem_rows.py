"""The form of a problem in the status, and the search that runs the checks for problems."""

from collections.abc import Callable, Iterable, Mapping

from node.api_types.problems import StatusProblem
from node.util.failures import Failures
from node.util.faults import FaultSeverity


def problem_row(
    code: str,
    severity: FaultSeverity,
    text: str,
    command: str,
    subject: str = "",
    *,
    since_at: str | None = None,
) -> StatusProblem:
    """Return a problem. ``command`` is what an operator runs next, and ``subject`` is added as its last argument."""
    arguments = command.split() + ([subject] if subject else [])
    return StatusProblem(
        code=code, subject=subject, severity=severity, text=text, since_at=since_at, next=arguments
    )


def describe_difference(what: str, sides: Iterable[list[str]]) -> str:
    """Return a text such as "the data of ns3 differs from that of ns1, ns2"; the nodes of one side agree."""
    first, *others = map(", ".join, sides)
    return f"the {what} of {first} differs from that of {' and from that of '.join(others)}"


class ProblemSearch(Failures):
    """One run of all checks. A check that fails stops no other, and becomes the problem ``check_failed``."""

    def __init__(self, earlier: Mapping[str, list[StatusProblem]] | None = None) -> None:
        """``earlier`` has the ``results`` of the previous search."""
        super().__init__("problem_check.failed")
        self._earlier = earlier or {}
        self.results: dict[str, list[StatusProblem]] = {}
        """The problems that each check has found."""

    def run[**P](
        self, find: Callable[P, Iterable[StatusProblem]], *arguments: P.args, **options: P.kwargs
    ) -> list[StatusProblem]:
        """Run a check of the whole cluster. Its name is that of the function, without the verb."""
        name = find.__name__.lstrip("_").removeprefix("find_").replace("_", " ")
        return self.run_as(name, find, *arguments, **options)

    def run_as[**P](
        self, name: str, find: Callable[P, Iterable[StatusProblem]], *arguments: P.args, **options: P.kwargs
    ) -> list[StatusProblem]:
        """Run a check under a name that is unique in this search.

        A check that fails keeps its earlier problems, or the receivers would be told that these have ended.
        """
        problems = self.results[name] = []
        try:  # ``isolate`` would double the time for thousands of services
            problems += find(*arguments, **options)
        except Exception as error:
            self._note(name, error)
        if name in self.parts:
            keys = {(problem.code, problem.subject) for problem in problems}
            earlier = self._earlier.get(name, ())
            problems += (problem for problem in earlier if (problem.code, problem.subject) not in keys)
        return problems

    def list_failures(self, node: str) -> list[StatusProblem]:
        """Return the problem that names the failures, and the earlier problems of checks that could not begin."""
        problems = [
            StatusProblem(
                "check_failed",
                node,
                "critical",
                f"{node} may miss problems; {text}",
                None,
                ["qdns", "bugreport"],
            )
            for text in self.describe()
        ]
        for name in sorted(self.parts.keys() - self.results.keys()):
            self.results[name] = self._earlier.get(name, [])
            problems += self.results[name]
        return problems
