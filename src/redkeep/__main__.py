"""The command ``redkeep``, and ``python -m redkeep``. It continues in ``cli/main.py``."""


def main() -> None:
    """Prevents a traceback for Ctrl-C before and after a command. That is why all imports are in here."""
    try:
        import signal

        from redkeep.cli.main import main as run

        try:
            run()
        finally:
            if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
                signal.signal(signal.SIGINT, signal.SIG_DFL)
    except KeyboardInterrupt:
        raise SystemExit(130) from None  # INTERRUPTED of cli/main.py, which may not be loaded


if __name__ == "__main__":
    main()
