"""Reads decoded JSON as a model."""

from node.api.http.problem_details import invalid_data_problem
from node.util.decoded_data import InvalidData, read_decoded


def read_data[Model](model: type[Model], data: object) -> Model:
    """Read decoded JSON as this model. Raises ``Problem`` with all errors and their JSON pointers."""
    try:
        return read_decoded(model, data)
    except InvalidData as invalid:
        raise invalid_data_problem(invalid) from None
