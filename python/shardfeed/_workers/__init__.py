"""Run the user's Dataset, transforms and collators in worker processes. They work for any loader that gives them steps.

A step goes from pool through channel to process, where recipe seeds and reads each sample and stack joins
them. The batch returns through shared, and an exception through errors. epochs and generators warn of two
mistakes in the user's code, which reach finds.
"""
