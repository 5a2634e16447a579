"""Who may connect to which port: Redkeep's own rules, the owner's firewall, and the cloud's security group."""
