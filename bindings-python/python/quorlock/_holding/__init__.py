"""Records which thread, task, block or background work holds a guard."""
