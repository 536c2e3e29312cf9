"""Decide how far Python's workers read ahead and how many there are, and say why the loop waits.

This is the twin of Go's internal/waiting/pace, whose comment explains the rule. It exists because a DataLoader has no Go process.

A Stopwatch (usage.py) measures each batch where it is made. The loop adds that Cost and its own times to the Pacer (pacer.py),
which reads no clock, and only answers with a number of workers and a depth. The Pacer's Meter (meter.py) keeps the recent steps
apart from the start and the gaps between epochs, and advice.py turns them into a sentence.
"""
