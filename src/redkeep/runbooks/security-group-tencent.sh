#!/bin/sh
# Creates a security group for the new cloud instance with tccli: ports 80 and 443 open to all, SSH to one address.
# It has no rules for Redis. `redkeep plan` prints the rules that the nodes need to reach each other.
set -eu
: "${REGION:?the region of the new server}" "${INSTANCE:?the id of the new server, such as ins-0a1b2c3d}"
: "${SSH_FROM:?the address that you administer from, such as 203.0.113.7/32}"
case $SSH_FROM in *[!0-9./]*|*/0) echo "SSH_FROM is not one IPv4 address" >&2; exit 2;; esac
GROUP=$(tccli vpc CreateSecurityGroupWithPolicies --region "$REGION" --GroupName rescued-closed \
  --GroupDescription '80, 443, SSH from one address' \
  --SecurityGroupPolicySet '{"Ingress": [{"Protocol": "TCP", "Port": "22", "Action": "ACCEPT", "PolicyDescription": "SSH", "CidrBlock": "'"$SSH_FROM"'"}, {"CidrBlock": "0.0.0.0/0", "Protocol": "TCP", "Port": "80", "Action": "ACCEPT", "PolicyDescription": "web"}, {"Ipv6CidrBlock": "::/0", "Protocol": "TCP", "Port": "80", "Action": "ACCEPT", "PolicyDescription": "web"}, {"CidrBlock": "0.0.0.0/0", "Protocol": "TCP", "Port": "443", "Action": "ACCEPT", "PolicyDescription": "web with TLS"}, {"Ipv6CidrBlock": "::/0", "Protocol": "TCP", "Port": "443", "Action": "ACCEPT", "PolicyDescription": "web with TLS"}], "Egress": [{"CidrBlock": "0.0.0.0/0", "Protocol": "ALL", "Port": "ALL", "Action": "ACCEPT", "PolicyDescription": "updates"}, {"Ipv6CidrBlock": "::/0", "Protocol": "ALL", "Port": "ALL", "Action": "ACCEPT", "PolicyDescription": "updates"}]}' \
  --filter SecurityGroup.SecurityGroupId --output text)
# The output must show the ID of the new group (sg-...), then only the five inbound and two outbound rules from above:
echo "$GROUP"
tccli vpc DescribeSecurityGroupPolicies --region "$REGION" --SecurityGroupId "$GROUP"
# This also removes the instance from all other security groups:
tccli cvm ModifyInstancesAttribute --region "$REGION" --InstanceIds "[\"$INSTANCE\"]" \
  --SecurityGroups "[\"$GROUP\"]"
# SecurityGroupIds must contain only the new group:
tccli cvm DescribeInstances --region "$REGION" --InstanceIds "[\"$INSTANCE\"]" \
  --filter 'InstanceSet[0].SecurityGroupIds'
