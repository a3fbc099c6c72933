An editor's copy.
