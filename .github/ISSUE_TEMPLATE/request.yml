name: Request or question
description: Something that you cannot do with Trivet, or could not find in its manual.
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Describe the task, with the size of your data and cluster if that matters.
    validations:
      required: true
  - type: textarea
    id: tried
    attributes:
      label: What have you tried, and where did you look?
