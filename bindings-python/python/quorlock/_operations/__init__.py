"""Implements the methods that the blocking API and the asyncio API share."""
