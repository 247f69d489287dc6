"""`python -m quorlock` is the `quorlock` command."""

from quorlock._command import main

if __name__ == "__main__":
    main()
