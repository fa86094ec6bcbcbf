"""Reads decoded JSON as a model."""

from typing import TypeVar

from node.api.http.problem_details import invalid_data_problem
from node.util.decoded_data import InvalidData, read_decoded

Model = TypeVar("Model")


def read_data(model: type[Model], data: object) -> Model:
    """Read decoded JSON as this model. Raises ``Problem`` with all errors and their JSON pointers."""
    try:
        return read_decoded(model, data)
    except InvalidData as invalid:
        raise invalid_data_problem(invalid) from None
