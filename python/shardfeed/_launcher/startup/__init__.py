"""The directory that python -m shardfeed puts on PYTHONPATH. Add no modules here: they could shadow the user's."""
