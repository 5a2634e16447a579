"""The deployment file, ``redkeep.yaml``. ``load.py`` reads it into a ``Spec``, and ``spec.py`` lists its keys."""
