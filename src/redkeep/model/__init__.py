"""The values that all other packages share: the deployment file, engines, observations, plans and findings."""
