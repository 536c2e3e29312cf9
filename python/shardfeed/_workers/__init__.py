"""Run the user's Dataset, transforms and collators.

A step goes from runner through pool and channel to process, where recipe seeds and reads each sample and
stack joins them. The batch returns through shared, and an exception through errors.
"""
