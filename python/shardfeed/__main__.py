"""python -m shardfeed runs a program with shardfeed's iterator in every DataLoader."""

from ._launcher import main

if __name__ == "__main__":
    main()
